# Two gateways behind one Service. README.md says how to make their Secrets.
apiVersion: v1
kind: Service
metadata:
  name: twostep-gateway
spec:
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
      securityContext:
        runAsNonRoot: true
        fsGroup: 27100
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - name: client
          secret: {secretName: twostep-client, defaultMode: 0440}
        - name: token
          secret: {secretName: twostep-token, defaultMode: 0440}
      containers:
        - name: gateway
          image: twostep:latest
          command: [twostep, gateway, --cluster, /client, --http, "0.0.0.0:26657", --http-token-file, /token/token]
          volumeMounts:
            - {name: client, mountPath: /client}
            - {name: token, mountPath: /token}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: http, containerPort: 26657}
          resources:
            requests: {cpu: 500m, memory: 512Mi}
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
