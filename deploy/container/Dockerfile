# Builds the image for a node: docker build --file deploy/container/Dockerfile --tag relais .
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release -p relais-node

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates curl jq \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --system --uid 999 --create-home --home-dir /var/lib/relais relais
COPY --from=build /src/target/release/relais /usr/bin/relais
USER relais
WORKDIR /var/lib/relais
VOLUME /var/lib/relais
ENV RELAIS_DATA_DIR=/var/lib/relais/data
EXPOSE 7700/tcp 7800/udp
ENTRYPOINT ["relais"]
CMD ["start"]
