# A patch for the Deployment of kubernetes-gateway.yaml. README.md says how to apply it.
spec:
  template:
    spec:
      containers:
        - name: gateway
          # Clients connect to each gateway by its own address, so only pods of this cluster reach them.
          command:
            - twostep
            - gateway
            - --cluster=/client
            - --http=[::]:26657
            - --http-token-file=/token/token
            - --kafka=[::]:9092
            - --kafka-advertise=$(POD_IP):9092
            - --kafka-password-file=/token/token
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          ports:
            - {name: kafka, containerPort: 9092}
