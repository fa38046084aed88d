apiVersion: v2
name: starling
description: Starling, a Dynamo-style quorum-replicated key-value database
type: application
version: 0.9.0
appVersion: "0.9.0"
kubeVersion: ">=1.28.0-0"
