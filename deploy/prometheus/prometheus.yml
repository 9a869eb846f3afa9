# An example for three nodes. If you already have a prometheus.yml, copy only the rule file and the job into it. Replace
# the targets with your nodes' HTTP addresses.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: relais
    # Create a token for Prometheus only if the cluster already has API tokens:
    # `relais token create --role read --name prometheus`. Creating the first token locks out clients that don't have one.
    # authorization:
    #   credentials_file: /etc/prometheus/relais.token
    # For nodes on other machines, use HTTPS with the CA certificate from `relais cluster ca`:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/relais-ca.pem
    static_configs:
      - targets:
          - 127.0.0.1:7700
          - 127.0.0.1:7701
          - 127.0.0.1:7702
