apiVersion: v2
name: roster
description: Service discovery and dynamic configuration, compatible with Nacos
type: application
version: 1.0.0-rc.4
appVersion: "1.0.0-rc.4"
kubeVersion: ">=1.27.0-0"
