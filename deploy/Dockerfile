# Build it in the root of the checkout:
#   docker build -f cmd/holdfastd/Dockerfile -t holdfastd .
#   docker run -p 127.0.0.1:4653:4653 -v holdfast:/data holdfastd
# --unsafe-network is for that network of one container, whose port only this host can reach. On others give tokens and
# TLS in its place.
FROM golang:1.26 AS build
WORKDIR /src
COPY . .
RUN cd cmd && GOWORK=off CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o /holdfastd ./holdfastd && mkdir /data

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /holdfastd /holdfastd
COPY --from=build --chown=65532:65532 /data /data
USER 65532:65532
ENV HOLDFASTD_DATA=/data HOLDFASTD_LISTEN=0.0.0.0:4653
VOLUME /data
EXPOSE 4653
ENTRYPOINT ["/holdfastd"]
CMD ["--unsafe-network"]
