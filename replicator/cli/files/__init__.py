"""Commands that work on files without a running agent: encode, plan, merge, diff and verify."""
