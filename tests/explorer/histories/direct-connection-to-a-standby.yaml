# A pod that never had traffic keeps its direct connections, whatever restarts the closing delay.
services: {web: a/a/}
steps:
- 1 annotate east web close-connections-after=2s
- 10 leader east stop same-disk
- 22 unready west pod=web 5
- 36 rollout west web recreate
- 56 blind west all 20
