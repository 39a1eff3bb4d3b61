"""The `kvshim` command: it parses arguments, calls the other packages, and prints.

It may import `testing`, `machine`, `node`, `inspection`, `recovery`, `serving`, `notifications`,
`backup`, `cluster`, `advice`, `store` and the foundations.
"""
