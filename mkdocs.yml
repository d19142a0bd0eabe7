site_name: Replicator
site_description: Multi-cluster failover for Kubernetes Services
docs_dir: docs
site_dir: site
use_directory_urls: true
theme:
  name: material
  # No web fonts, so the manual works offline.
  font: false
  features:
    - content.code.copy
    - navigation.top
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
plugins:
  - search
markdown_extensions:
  - admonition
  - attr_list
  - pymdownx.highlight
  - pymdownx.superfences
  - tables
  - toc:
      permalink: true
validation:
  links:
    anchors: warn
    absolute_links: warn
    unrecognized_links: warn
nav:
  - Home: index.md
  - Getting started:
      - getting-started/demo.md
      - getting-started/install.md
      - getting-started/distributions.md
      - getting-started/kind.md
      - getting-started/first-failover.md
      - getting-started/remote-outage.md
      - getting-started/install-options.md
  - Guides:
      - guides/will-it-fail-over.md
      - guides/global-services.md
      - guides/service-export.md
      - guides/databases.md
      - guides/failover-policy.md
      - guides/drain-and-weight.md
      - guides/evacuation.md
      - guides/impact.md
      - guides/ingress.md
      - guides/internet-clients.md
      - guides/xds.md
      - guides/envoy-prometheus.md
      - guides/open-connections.md
      - guides/networks.md
      - guides/node-ports.md
      - guides/network-policies.md
      - guides/certificates.md
      - guides/add-remove-cluster.md
      - guides/hubs-and-edge-sites.md
      - guides/migrate.md
      - guides/inspect-state.md
      - guides/directory-mode.md
      - guides/three-machines.md
      - guides/chaos.md
  - Operations:
      - operations/troubleshooting.md
      - operations/monitoring.md
      - operations/runbooks.md
      - operations/configuration.md
      - operations/high-availability.md
      - operations/backup.md
      - operations/sizing.md
      - operations/upgrade.md
      - operations/uninstall.md
  - Concepts:
      - concepts/failure-behaviour.md
      - concepts/failure-detection.md
      - concepts/routing.md
      - concepts/replication.md
      - concepts/security.md
      - concepts/limitations.md
      - concepts/comparison.md
  - Reference:
      - reference/configuration.md
      - reference/helm-values.md
      - reference/annotations.md
      - reference/rbac-and-ports.md
      - reference/consumers.md
      - reference/cli.md
      - reference/metrics.md
      - reference/error-codes.md
      - reference/limits.md
      - reference/routing-rules.md
      - reference/service-imports.md
      - reference/node-agents.md
      - reference/xds.md
      - reference/diagnosis.md
      - reference/agent-faults.md
      - reference/source-directory.md
      - reference/state-files.md
      - reference/chaos-scripts.md
      - reference/http-api.md
      - reference/protocol.md
      - reference/compatibility.md
      - reference/glossary.md
  - CRDT test kit:
      - crdt-kit/guide.md
      - crdt-kit/protocol.md
      - crdt-kit/search.md
      - crdt-kit/stores.md
      - crdt-kit/library.md
      - crdt-kit/api.md
      - crdt-kit/detection.md
  - Development:
      - development/architecture.md
      - development/detector.md
      - development/extending.md
      - development/kubernetes-rules.md
      - development/testing.md
      - development/simulation.md
      - development/explorer.md
      - development/decisions.md
  - Results:
      - results/failover.md
      - results/fleet.md
      - results/open-connections.md
      - results/envoy.md
      - results/benchmarks.md
      - results/benchmarks-kubernetes.md
      - results/release-check.md
      - results/conformance.md
