"""The kinds of Job, and the process that runs one inside its Pod."""
