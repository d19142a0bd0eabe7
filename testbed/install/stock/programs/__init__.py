"""Programs that run in the pods of the stock image, whose libraries they use."""
