"""The custom resources as pydantic models. `dev.generate` builds the CRDs from them."""
