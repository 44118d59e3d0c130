# The operator's image: docker buildx build --load --platform linux/amd64 -f deploy/docker/Dockerfile -t etcd-operator .
#
# hack/image builds the files, here and in `make image`. `make image` needs no container engine: it runs that script on the
# host and reads USER and ENTRYPOINT from the last stage. It ignores other instructions.
#
# The compiler runs on the builder's own processor, and cross-compiles. Docker without BuildKit sets neither variable.
# Debian's libm.a for cross-compiling to amd64 names its parts by their native path.
FROM --platform=${BUILDPLATFORM:-linux} docker.io/library/rust:1.95-bookworm AS build
ARG TARGETARCH
ENV ARCH=$TARGETARCH
RUN apt-get update \
 && apt-get install -y --no-install-recommends jq protobuf-compiler libprotobuf-dev \
 && if [ -n "$ARCH" ] && [ "$ARCH" != "$(dpkg --print-architecture)" ]; then \
      apt-get install -y --no-install-recommends "crossbuild-essential-$ARCH" qemu-user-static \
      && rustup target add "$(echo "$ARCH" | sed 's/amd64/x86_64/; s/arm64/aarch64/')-unknown-linux-gnu" \
      && { [ "$ARCH" != amd64 ] || { mkdir -p /usr/lib/x86_64-linux-gnu && ln -s /usr/x86_64-linux-gnu/lib/libm[-v]*.a /usr/lib/x86_64-linux-gnu; }; }; \
    fi \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN hack/image

FROM scratch
COPY --from=build /src/target/image/etcd-operator.rootfs/ /
USER 65532:65532
ENTRYPOINT ["/etcd-operator"]
