"""What a program can use after `import logmq.client` alone."""

import subprocess
import sys


def test_the_errors_the_limits_and_the_model_are_imported_too():
    program = "import logmq.client; logmq.errors, logmq.limits, logmq.model"
    subprocess.run([sys.executable, "-c", program], check=True)
