"""The process: builds a node from its components, and starts, supervises and stops it.

It may import `serving`, `notifications`, `backup`, `cluster`, `store` and the foundations.
"""
