"""The recovery model: what the stores can restore, and what follows from that."""
