"""Pure decisions of the Migration resource."""
