scrape_configs:
  - job_name: redis
    scrape_interval: 1s
    static_configs:
      - targets: ["exporter:9121"]
