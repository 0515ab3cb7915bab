# cargo build --profile dist && docker build -f deploy/Dockerfile -t twostep target/dist
FROM debian:stable-slim
COPY twostep /usr/local/bin/twostep
USER 27100:27100
ENV TWOSTEP_LANES=auto
EXPOSE 27100 27100/udp 27200
ENTRYPOINT ["twostep"]
CMD ["node", "--config", "/var/lib/twostep/node/config.toml", "--listen", "[::]:27100", "--ops", "[::]:27200"]
