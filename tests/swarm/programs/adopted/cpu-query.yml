# For `promtool test rules`: cAdvisor's series of two tasks of shop_web, which use 0.5 and 0.25
# cores, of another service, and of the whole machine.
tests:
  - interval: 15s
    input_series:
      - series: container_cpu_usage_seconds_total{container_label_com_docker_swarm_service_name="shop_web",cpu="total",id="/docker/a"}
        values: 0+7.5x8
      - series: container_cpu_usage_seconds_total{container_label_com_docker_swarm_service_name="shop_web",cpu="total",id="/docker/b"}
        values: 0+3.75x8
      - series: container_cpu_usage_seconds_total{container_label_com_docker_swarm_service_name="shop_db",cpu="total",id="/docker/c"}
        values: 0+15x8
      - series: container_cpu_usage_seconds_total{cpu="total",id="/"}
        values: 0+30x8
    promql_expr_test:
      # Rounded, because the last bit of the rate depends on the version of Prometheus.
      - expr: round(sum(rate(container_cpu_usage_seconds_total{container_label_com_docker_swarm_service_name="shop_web"}[1m])), 0.001)
        eval_time: 2m
        exp_samples:
          - labels: "{}"
            value: 0.75
