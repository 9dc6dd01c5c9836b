server:
  port: 0
spring:
  application:
    name: shop
  config:
    import: nacos:shop.yaml
  cloud:
    loadbalancer:
      cache:
        enabled: false # otherwise it calls providers up to 35 s after they have left
