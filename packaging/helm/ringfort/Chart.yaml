apiVersion: v2
name: ringfort
description: A sharded cache cluster for Redis clients, replicated by Raft.
type: application
version: 0.7.0
appVersion: "0.7.0"
# Older versions cannot delete a StatefulSet's volumes when it shrinks.
kubeVersion: ">= 1.27.0-0"
