"""Runs the exhaustive search: ``make exhaustive``."""

import sys

from tests.exhaustive.search import main

sys.exit(main())
