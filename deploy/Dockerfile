# A minimal image that contains only the static binary and runs as an unprivileged user.
#
#   docker build -f deploy/Dockerfile -t starling:dev .     builds the binary in a container
#   ./scripts/image                                         uses the local Go toolchain; pulls nothing
#
# Both methods use the final stage below, which scripts/image extracts from this file. That script
# also sets the build arguments VERSION and COMMIT, which scripts/version prints.

FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG COMMIT
RUN CGO_ENABLED=0 go build -trimpath -o /out/starling \
    -ldflags "-X github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv.linkedRevision=$COMMIT" ./cmd/starling
RUN mkdir /out/data /out/licenses && install -m 644 LICENSE /out/licenses && \
    ./scripts/notices >/out/licenses/THIRD_PARTY_NOTICES

FROM scratch
ARG VERSION
ARG COMMIT
LABEL org.opencontainers.image.version=$VERSION org.opencontainers.image.revision=$COMMIT
COPY --from=build /out/licenses /licenses
COPY --from=build /out/starling /starling
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
# The ports listen on all interfaces, so the server needs STARLING_CERTS or STARLING_INSECURE.
ENV STARLING_DIR=/data \
    STARLING_CLIENT_ADDR=:7400 \
    STARLING_PEER_ADDR=:7401 \
    STARLING_GOSSIP_ADDR=:7402 \
    STARLING_HTTP_ADDR=:7403
VOLUME /data
EXPOSE 7400 7401 7402 7402/udp 7403 7404
ENTRYPOINT ["/starling"]
CMD ["server"]
