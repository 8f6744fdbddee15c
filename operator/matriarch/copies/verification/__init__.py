"""Search a scrubbed copy for a sample of the values that its script replaced."""
