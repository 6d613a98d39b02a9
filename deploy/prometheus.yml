# Prometheus scraping three daemons. Change the addresses and paths; see docs/guides/observability.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - /etc/prometheus/holdfast/alerts.yml

scrape_configs:
  # The alert rules expect this name, and one deployment in the job.
  - job_name: holdfastd
    scheme: https
    authorization:
      # The secret from "holdfastd token prometheus --role viewer".
      credentials_file: /etc/prometheus/holdfast/token
    tls_config:
      # The authority that signed the daemons' --tls-cert.
      ca_file: /etc/prometheus/holdfast/ca.crt
    static_configs:
      # List each daemon, not the load balancer.
      - targets: ["10.0.0.1:4653", "10.0.0.2:4653", "10.0.0.3:4653"]
