# One controller and one broker, for development. Nothing is replicated.
controller: { replicas: 1, storage: { size: 1Gi } }
broker: { replicas: 1, storage: { size: 10Gi }, resources: { requests: { cpu: 100m, memory: 256Mi } } }
config:
  default.replication.factor: 1
  min.insync.replicas: 1
  offsets.topic.replication.factor: 1
  transaction.state.log.replication.factor: 1
  transaction.state.log.min.isr: 1
