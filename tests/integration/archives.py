"""The directories that earlier releases have written."""

from __future__ import annotations

from pathlib import Path

ARCHIVES = Path(__file__).with_name("stored_directories")
