# Three zones, of which any one may fail. Every acknowledged record is in two of them (docs/sites.md).
racks: { label: topology.kubernetes.io/zone, spread: required, controllers: true }
config:
  min.insync.racks: 2
