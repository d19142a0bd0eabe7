# Watch streams -> changes.  base is what every slice or object has unless a line says otherwise; a line is
# [type, name, endpoints, extra fields]; changes are [line, op, address, fields that differ from ready].
cases:
  - case: EC17
    title: a trigger time alone is no change
    kind: Endpoints
    lines:
      - [ADDED, cart, [{ip: 10.20.1.4}], {trigger: "2025-12-02T06:00:03Z"}]
      - [MODIFIED, cart, [{ip: 10.20.1.4}], {trigger: "2025-12-02T06:00:05Z"}]
      - [MODIFIED, cart, [{ip: 10.20.1.4}, {ip: 10.20.1.5}], {}]
    changes: [[1, add, 10.20.1.4], [3, add, 10.20.1.5]]
  - case: EC19
    title: a slice takes with it only what no other slice holds
    lines:
      - [ADDED, aa1, [{addresses: [10.20.1.4]}, {addresses: [10.20.1.5]}]]
      - [ADDED, bb2, [{addresses: [10.20.1.4]}, {addresses: [10.20.1.6]}]]
      - [DELETED, aa1, []]
    changes: [[1, add, 10.20.1.4], [1, add, 10.20.1.5], [2, add, 10.20.1.6], [3, remove, 10.20.1.5]]
  - case: EC21
    title: a pod moves between slices and becomes unready on the way
    lines:
      - [ADDED, aa1, [{addresses: [10.20.1.4], targetRef: {kind: Pod, name: cart-0, uid: p0}}]]
      - [MODIFIED, bb2, [{addresses: [10.20.1.4], conditions: {ready: false}, targetRef: {kind: Pod, name: cart-0, uid: p0}}], {trigger: "2025-12-02T06:00:09Z"}]
      - [DELETED, aa1, [{addresses: [10.20.1.4], targetRef: {kind: Pod, name: cart-0, uid: p0}}]]
    changes: [[1, add, 10.20.1.4, {pod: cart-0}], [2, add, 10.20.1.4, {pod: cart-0, ready: false, serving: false}]]
  - case: EC21
    title: the older statement seen last changes nothing
    lines:
      - [ADDED, bb2, [{addresses: [10.20.1.4], conditions: {ready: false}, targetRef: {kind: Pod, name: cart-0, uid: p0}}], {trigger: "2025-12-02T06:00:09.5Z"}]
      - [ADDED, aa1, [{addresses: [10.20.1.4], targetRef: {kind: Pod, name: cart-0, uid: p0}}], {trigger: "2025-12-02T07:00:09.25+01:00"}]
      - [DELETED, bb2, []]
    changes: [[1, add, 10.20.1.4, {pod: cart-0, ready: false, serving: false}], [3, add, 10.20.1.4, {pod: cart-0}]]
  - case: EC18
    title: the mirrored slice goes while the Endpoints stay
    kind: Endpoints
    lines:
      - [ADDED, cart, [{ip: 10.20.1.4}]]
      - [ADDED, cart-m5, [{addresses: [10.20.1.4]}], {kind: EndpointSlice}]
      - [DELETED, cart-m5, [{addresses: [10.20.1.4]}], {kind: EndpointSlice}]
      - [DELETED, cart, []]
    changes: [[1, add, 10.20.1.4], [4, remove, 10.20.1.4]]
  - case: EC28
    title: removing one family's slice removes only that family
    lines:
      - [ADDED, four, [{addresses: [10.20.1.4]}]]
      - [ADDED, six, [{addresses: ["fd00:db8::4"]}], {family: IPv6}]
      - [DELETED, six, []]
    changes: [[1, add, 10.20.1.4], [2, add, "fd00:db8::4"], [3, remove, "fd00:db8::4"]]
  - case: EC35
    title: a change of unknown fields only is none
    lines:
      - [ADDED, aa1, [{addresses: [10.20.1.4]}]]
      - [MODIFIED, aa1, [{addresses: [10.20.1.4], hints: {forZones: [{name: z}]}, future: 1}], {future: 2}]
    changes: [[1, add, 10.20.1.4]]
  - case: E14
    title: a service made anew keeps its new slice when the old one's delete comes late
    lines:
      - [ADDED, aa1, [{addresses: [10.20.1.4]}], {uid: old}]
      - [ADDED, aa1, [{addresses: [10.20.1.4]}], {uid: new}]
      - [DELETED, aa1, [{addresses: [10.20.1.4]}], {uid: old}]
    changes: [[1, add, 10.20.1.4]]
