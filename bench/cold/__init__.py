"""Counts what each job costs when the store exceeds the page cache: `python -m bench.cold`."""
