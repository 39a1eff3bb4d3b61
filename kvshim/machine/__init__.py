"""All that reads or changes this machine: its services, its Kubernetes, and the procedures.

Everything here blocks, and no node imports it. The `__init__` files import nothing, so that
`kvshim status` stays quick.

It may import `node`, `inspection`, `recovery`, `serving`, `notifications`, `backup`, `cluster`,
`advice`, `store` and the foundations.
"""
