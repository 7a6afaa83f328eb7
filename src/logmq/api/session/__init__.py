"""The asyncio session under the public classes, and how their calls reach it from threads and tasks."""
