"""Tools that exercise the agent: the demo, chaos experiments and the simulator."""
