# A node port whose new pod is Ready 9 s before it listens is used as soon as it answers.
services: {api: /abcabcab/, db: /abcabcab/}
node_ports: [west]
steps:
- 10 load east api 4.2 64
- 14 churn west api refuse 9 60
