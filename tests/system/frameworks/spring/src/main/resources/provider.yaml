spring:
  application:
    name: orders
  cloud:
    nacos:
      config:
        import-check:
          enabled: false # it has the config starter, and reads no config
