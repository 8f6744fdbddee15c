"""What the agent does on the primary: promotion, demotion, health checks and client routing."""
