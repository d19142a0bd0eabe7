# A cluster that pauses for 6 s is left for one pod, and is used again as soon as it answers.
services: {api: /abcabcabca/a, db: /abcabcabca/a}
standby: true
steps:
- 10 load east db 4.4 74
- 14 pause west 6 14 70
