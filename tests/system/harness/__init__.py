"""What the Python suites share: building programs, running them and nodes, and waiting."""

from pathlib import Path

HOST = "127.0.0.1"
ROOT = Path(__file__).resolve().parents[3]
CACHE = ROOT / "tests/system/.cache"
