# HovercRaft's programs on Debian. deploy/image.sh builds the programs (profile-guided by default) and this image.
FROM debian:12-slim
ARG PACKAGES
RUN [ -z "$PACKAGES" ] || { apt-get update && apt-get install --yes --no-install-recommends $PACKAGES && rm -r /var/lib/apt/lists/*; }
COPY copyright /usr/share/doc/hovercraft/copyright
COPY bin/ /usr/bin/
COPY rates.sh /usr/bin/hovercraft-rates
# The data and admin ports. A node may need others, depending on its cluster.ron.
EXPOSE 8000/udp 9000/tcp
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["hovercraft-node"]
CMD ["--help"]
