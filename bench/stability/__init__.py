"""The stability benchmark: a busy or slow cluster must keep its primary and its sessions."""
