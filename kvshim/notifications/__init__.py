"""Tells a person about problems and repairs, and calls the heartbeat URL.

It may import `backup`, `cluster`, `advice`, `store` and the foundations.

docs/design/advice.md has the reasons.
"""
