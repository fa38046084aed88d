# A minimal image that contains only the static binary and runs as an unprivileged user.
#
#   docker build -f deploy/Dockerfile -t starling:dev .     builds the binary in a container
#   ./scripts/image                                         uses the local Go toolchain; pulls nothing
#
# Both methods use the final stage below, which scripts/image extracts from this file.

FROM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -o /out/starling ./cmd/starling && mkdir /out/data

FROM scratch
COPY --from=build /out/starling /starling
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
ENV STARLING_DIR=/data \
    STARLING_CLIENT_ADDR=:7400 \
    STARLING_PEER_ADDR=:7401 \
    STARLING_GOSSIP_ADDR=:7402 \
    STARLING_HTTP_ADDR=:7403
VOLUME /data
EXPOSE 7400 7401 7402 7402/udp 7403 7404
ENTRYPOINT ["/starling"]
CMD ["server"]
