"""The page of `kvshim ui`: a read-only view of `inspection`, in a process of its own.

Connections have a thread each. Everything that reads the store runs on the main thread (`worker`).
The files in `static` are served as they are written; there is no build step.
"""
