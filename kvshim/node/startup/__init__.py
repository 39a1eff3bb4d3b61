"""Starting a node: inspecting its data directory, and bootstrapping a cluster or a member."""
