apiVersion: v2
name: roster
description: A clustered service registry that speaks the Nacos naming protocol
type: application
version: 1.0.0-rc.1
appVersion: "1.0.0-rc.1"
kubeVersion: ">=1.27.0-0"
