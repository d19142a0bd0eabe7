# Scaling under a weight closes no connection, while another cluster serves too.
services: {web: /a/a}
steps:
- 0 annotate east web close-connections-after=2s
- 3 weight west all 25 65
- 10 scale west web aa
- 18 scale west web aaa
- 26 scale west web aaaa
- 34 scale west web aaaaaaaa
- 42 scale west web aaaaaaaaaaaaaaaa
- 50 scale west web aaaaaaaaaaaaaaaaaaaaaaaa
