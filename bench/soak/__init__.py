"""The soak test: run the production sample for a long time, and check that nothing grows without a bound."""
