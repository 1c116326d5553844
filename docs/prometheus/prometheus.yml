# Scrapes the gateway's metrics. The file `token` has the token of a key for metrics:
#     funker keys create prometheus --call funker.metrics --token
global:
  scrape_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: funker
    authorization:
      credentials_file: token
    static_configs:
      - targets: ["127.0.0.1:8080"]
