# A standby service whose new port refused at first is no longer reported after its next probe.
services:
  api: a/ab/
  broker: /ab/
steps:
- 14 refuse west service=api 50
- 15 port west api rolling
