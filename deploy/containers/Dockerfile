# HovercRaft's programs. deploy/image.sh builds the programs (profile-guided by default) and this image.
ARG BASE=debian:12-slim
FROM $BASE
ARG PACKAGES
RUN [ -z "$PACKAGES" ] || { apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends $PACKAGES && rm -r /var/lib/apt/lists/*; }
COPY copyright /usr/share/doc/hovercraft/copyright
COPY bin/ /usr/bin/
ARG PROGRAMS=hovercraft-node
RUN for program in $PROGRAMS; do "$program" --help >/dev/null || { \
        echo "$program does not start in this image. Give deploy/image.sh a --base with the libraries that it was built for" >&2; \
        exit 1; \
    }; done
COPY rates.sh /usr/bin/hovercraft-rates
# The data and admin ports. A node may need others, depending on its cluster.ron.
EXPOSE 8000/udp 9000/tcp
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["hovercraft-node"]
CMD ["--help"]
