"""How a node becomes a member: join tokens, members' certificates, and their renewal."""
