"""Full clusters with the chart installed and a sample workload.

Each outage costs about 20 s of recovery, so add assertions to a test with the same fault where you
can.
"""
