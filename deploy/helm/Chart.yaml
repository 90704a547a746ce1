apiVersion: v2
name: drover
description: A strictly serializable key-value service that also speaks the protocols of etcd, Redis, DynamoDB, SQS and S3
version: 0.9.0
appVersion: 0.9.0
