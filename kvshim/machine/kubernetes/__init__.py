"""The Kubernetes distributions. Each is one file or folder, with its settings and its steps.

Settings are quick to import. Steps load the readers of other datastores, and grpc.
"""
