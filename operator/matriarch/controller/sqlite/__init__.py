"""The parts of the controller that are specific to `engine: sqlite`."""
