# A node port whose new pod is Ready 9 s before it listens is rechecked every second.
# It still waits for its recovery delay, so some seeds miss the usual bound on goodput.
services: {api: /abcabcab/, db: /abcabcab/}
node_ports: [west]
steps:
- 10 load east api 4.2 64
- 14 churn west api refuse 9 60
