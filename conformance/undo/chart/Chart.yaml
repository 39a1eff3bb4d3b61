apiVersion: v2
name: shop
description: The application of the undo tests. For kubectl, they render it with `helm template`.
version: 1.0.0
