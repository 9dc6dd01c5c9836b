spring:
  application:
    name: orders
  cloud:
    nacos:
      config:
        file-extension: yaml
