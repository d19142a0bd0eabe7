# Only west has pods of web, and north's pods of pay die. No check may let an operator stop west.
services:
  web: /ab/
  pay: /ab/ab
steps:
- 20 drop north all 90
- 90 drain west all plain 10
