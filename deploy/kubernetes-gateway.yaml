# Two gateways behind one Service. README.md says how to make their Secrets.
apiVersion: v1
kind: Service
metadata:
  name: twostep-gateway
spec:
  ipFamilyPolicy: PreferDualStack
  selector: {app: twostep-gateway}
  ports:
    - {name: http, port: 26657}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: twostep-gateway
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: twostep-gateway}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: twostep-gateway
spec:
  replicas: 2
  selector:
    matchLabels: {app: twostep-gateway}
  template:
    metadata:
      labels: {app: twostep-gateway}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The pause below, and four times the gateway's --timeout.
      terminationGracePeriodSeconds: 50
      # Two gateways on one machine fail together. A small cluster may still place them so.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: twostep-gateway}
      securityContext:
        runAsNonRoot: true
        fsGroup: 27100
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - name: client
          emptyDir: {}
        - name: secret
          secret: {secretName: twostep-client, defaultMode: 0440}
        - name: token
          secret: {secretName: twostep-token, defaultMode: 0440}
      initContainers:
        # A Secret has no subfolders, so the files epoch-N/birth come in an archive.
        - name: folder
          image: &image twostep:latest
          workingDir: /client
          command:
            - sh
            - -ec
            - |
              ln -sf /secret/cluster.toml /secret/identity .
              if [ -f /secret/epochs.tar ]; then tar -xvf /secret/epochs.tar; fi
          volumeMounts:
            - {name: client, mountPath: /client}
            - {name: secret, mountPath: /secret}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Four times the gateway's --memory.
          resources: &resources
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 512Mi}
      containers:
        - name: gateway
          image: *image
          command: [twostep, gateway, --cluster, /client, --http, "[::]:26657", --http-token-file, /token/token]
          volumeMounts:
            - {name: client, mountPath: /client}
            - {name: secret, mountPath: /secret}
            - {name: token, mountPath: /token}
          securityContext: *restricted
          ports:
            - {name: http, containerPort: 26657}
          resources: *resources
          lifecycle:
            # The Service stops sending connections before the port closes.
            preStop:
              exec: {command: [sleep, "5"]}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            timeoutSeconds: 5
            periodSeconds: 5
