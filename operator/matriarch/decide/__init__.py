"""Pure functions that turn facts into plans. They read no clock, perform no I/O and do not use asyncio."""
