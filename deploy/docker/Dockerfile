# For those who have a container engine: docker build -f deploy/docker/Dockerfile -t etcd-operator .
# `make image` makes the same image without one.
FROM docker.io/library/rust:1.95-bookworm AS build
RUN apt-get update \
 && apt-get install -y --no-install-recommends protobuf-compiler libprotobuf-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# Static binaries: the final image holds nothing else. --target keeps the flag away from build scripts.
RUN target=$(rustc -vV | sed -n 's/^host: //p') \
 && RUSTFLAGS="-C target-feature=+crt-static" \
    cargo build --locked --release --target "$target" -p etcd-operator --bin etcd-operator \
 && RUSTFLAGS="-C target-feature=+crt-static" \
    cargo build --locked --release --target "$target" -p etcd-operator-backup \
 && mkdir /image \
 && ln -s etcd-operator /image/manager \
 && cp "target/$target/release/etcd-operator" "target/$target/release/etcd-operator-agent" /image

FROM scratch
COPY --from=build /image/ /
USER 65532:65532
ENTRYPOINT ["/etcd-operator"]
