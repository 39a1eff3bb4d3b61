"""Keeps the members' stores consistent and undamaged: comparing, scrubbing and replacing them."""
