"""Operations on this Pod's PostgreSQL server: its data directory, processes, settings and role in elections."""
