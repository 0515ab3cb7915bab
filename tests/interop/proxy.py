"""nginx with the configuration of `deploy/`, in front of gateways."""

import subprocess

from support import ROOT, Cluster, eventually, free_port, listens


def start_nginx(host: Cluster, gateways: list[int]) -> str:
    """Returns its URL. The certificate is `tls.crt` in the folder of `host`."""
    port, path = free_port(), host.path
    certificate = "openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=twostep"
    subprocess.run([*certificate.split(), "-addext", "subjectAltName=IP:127.0.0.1"], cwd=path, check=True, capture_output=True)
    site = (ROOT / "deploy/nginx.conf").read_text().replace("/etc/twostep", str(path)).replace("listen 443", f"listen 127.0.0.1:{port}")
    for server in [line for line in site.splitlines(keepends=True) if ":26657" in line]:
        site = site.replace(server, "".join(server.replace("26657", str(one)) for one in gateways))
    folders = "".join(f"{name}_temp_path {path}/{name};" for name in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    main = f"daemon off; master_process off; pid {path}/nginx.pid; events {{}} http {{ access_log off; {folders}\n{site}}}"
    (path / "nginx.conf").write_text(main)
    host.start("nginx", f"nginx -e stderr -c {path}/nginx.conf")
    eventually("nginx listens", lambda: listens(port))
    return f"https://127.0.0.1:{port}"
