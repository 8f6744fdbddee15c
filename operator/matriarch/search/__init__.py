"""Keep a search index in step with a table. See docs/decisions/search-index.md."""
