# EC38: equal tags, and merges that depend on the order.  Four statements about one element reach three
# replicas in every order, prefixes sent again; all must end alike.  Two of them carry one tag with
# different values: a writer's defect or a forgery, settled by the larger canonical bytes and counted.
element: shop/cart 10.20.1.4 http/8080
replicas: 3
statements:
  - {op: add, tag: "fjord:6", value: {ready: true}}
  - {op: add, tag: "fjord:6", value: {ready: false}}
  - {op: add, tag: "mesa:6", value: {ready: true}}
  - {op: add, tag: "fjord:5", value: {ready: true}}
winner: {tag: "mesa:6", value: {ready: true}}
of_the_equal_tags: {tag: "fjord:6", value: {ready: true}}
