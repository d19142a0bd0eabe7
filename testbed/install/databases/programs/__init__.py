"""Programs that run in the pods of the database image, whose libraries they use."""
