apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: relais
spec:
  replicas: 3
  serviceName: relais-nodes
  # After an outage, no node is ready until a majority is running, so pods must not wait for each other to start.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: relais

  template:
    metadata:
      labels:
        app.kubernetes.io/name: relais
    spec:
      serviceAccountName: relais
      # Service link variables would start with RELAIS_, the same prefix as the node's settings.
      enableServiceLinks: false
      # This lets the pod's first process reap the processes that jobs leave behind.
      shareProcessNamespace: true
      # Must be longer than the stop timeout (10m by default) plus a job's grace period.
      terminationGracePeriodSeconds: 750
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        # Otherwise every start would make the node's keys group-readable.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: relais

      initContainers:
        - name: prepare
          image: relais
          command: [bash, /run/relais/script/prepare.sh]
          env: &environment
            - name: RELAIS_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: NODES
              value: relais-nodes.$(NAMESPACE).svc
            - name: RELAIS_ADVERTISE
              value: $(RELAIS_NAME).$(NODES):7800
            - name: RELAIS_ADVERTISE_HTTP
              value: https://relais.$(NAMESPACE).svc:7700
            - name: RELAIS_DATA_DIR
              value: /var/lib/relais/data
            # A volume's device number can change when it is reattached. The StatefulSet never runs two copies of a node.
            - name: RELAIS_ACCEPT_MOVED
              value: "1"
          securityContext: &unprivileged
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/relais}
            - {name: join, mountPath: /run/relais/join}
            - {name: script, mountPath: /run/relais/script}
            - {name: kubernetes, mountPath: /run/relais/kubernetes}

      containers:
        - name: node
          image: relais
          command: [relais, start, --http, "0.0.0.0:7700", --config, /run/relais/join/relais.toml]
          env: *environment
          securityContext: *unprivileged
          ports:
            - {name: api, containerPort: 7700}
            - {name: quic, containerPort: 7800, protocol: UDP}
          # Jobs run in this container, too.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          # A large journal takes a while to open.
          startupProbe:
            httpGet: {path: /livez, port: api, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 450
          livenessProbe:
            httpGet: {path: /livez, port: api, scheme: HTTPS}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: api, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /var/lib/relais}
            - {name: join, mountPath: /run/relais/join}

      volumes:
        - name: join
          emptyDir: {medium: Memory}
        - name: script
          configMap: {name: relais-prepare}
        - name: kubernetes
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}

  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: relais
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: relais
