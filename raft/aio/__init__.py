"""The event loop of a node, and the transport of its connections. Both are asyncio's interfaces.

docs/design/process.md says why they replace asyncio's own. Each works without the other.
"""
