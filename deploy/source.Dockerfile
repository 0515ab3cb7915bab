# Compiles the program for Linux on any machine. In the root of the repository:
# docker build -f deploy/source.Dockerfile -t twostep .
FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist --features abci,s3

FROM debian:stable-slim
COPY --from=build /source/target/dist/twostep /usr/local/bin/twostep
USER 27100:27100
ENV TWOSTEP_LANES=auto
EXPOSE 27100 27100/udp 27200
ENTRYPOINT ["twostep"]
CMD ["node", "--config", "/var/lib/twostep/node/config.toml", "--listen", "[::]:27100", "--ops", "[::]:27200"]
