"""Runs the deployment tests, and ends with a list of the parts that this machine lacks the programs for."""

import pathlib
import sys
import unittest

if __name__ == "__main__":
    tests = unittest.defaultTestLoader.discover(str(pathlib.Path(__file__).parent))
    unittest.installHandler()
    result = unittest.TextTestRunner(verbosity=2).run(tests)
    for _, reason in result.skipped:
        print(f"SKIPPED: {reason}", file=sys.stderr)
    if not result.testsRun:
        sys.exit("No deployment test ran.")
    sys.exit(0 if result.wasSuccessful() else 1)
