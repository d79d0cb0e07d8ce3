# Writes traefik.tar: the program that TRAEFIK names, as the image that the setting `ingress` runs by default.
image=$(sed -n 's/^ *image: //p' "$FIXTURES/../../../controllers/src/manifests/ingress/traefik.yaml")
tar --create --file layer.tar --dereference /lib*/ld-linux-* --directory "${TRAEFIK%/*}" "${TRAEFIK##*/}"
cat >config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)", "config": {"Entrypoint": ["/${TRAEFIK##*/}"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c-64)"]}}
END
echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$image\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
tar --create --file traefik.tar --remove-files manifest.json config.json layer.tar
