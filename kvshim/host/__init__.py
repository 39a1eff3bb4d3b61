"""Reads this machine: the service, its settings and data, and the Kubernetes distribution.

`setup`, a join, `status`, `restore` and `migrate` all ask here, so that they agree. Nothing in this
package changes the machine. Everything blocks, and no node imports it.
"""
