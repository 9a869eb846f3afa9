apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: relais
spec:
  replicas: 3
  serviceName: relais-nodes
  # After an outage, no node is ready before a majority runs. So no pod may wait for the one before it.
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
      # These variables would begin with RELAIS_, like the settings of a node.
      enableServiceLinks: false
      # The pod's first process then reaps the processes that jobs leave behind.
      shareProcessNamespace: true
      # Longer than RELAIS_STOP_TIMEOUT and the grace of a job together.
      terminationGracePeriodSeconds: 210
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        # Otherwise each start would make the node's keys readable for the group.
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
            - name: RELAIS_STOP_TIMEOUT
              value: 1m
            # A volume can get another device number when it is attached again. The StatefulSet runs each node only once.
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
