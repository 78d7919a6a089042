"""The jobs of nginx: static files, and pages of DokuWiki from one php-cgi.

They need nothing that an installer generates.
"""

import contextlib
import os
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from processes import Word, run, shell, timed
from programs import HAVE_TREE
from service import NOBODY, RUNTIME, expect, newest, running

CURL = (
    "curl",
    "--disable",
    "--no-progress-meter",
    "--fail",
    "--fail-early",
    "--noproxy",
    "*",
    "--unix-socket",
    RUNTIME / "nginx",
)
PAGE = "http://localhost/doku.php?id=wiki:syntax"
NGINX_SETTINGS = """
daemon off;
pid nginx.pid;
worker_processes 2;
events {{}}
http {{
    access_log off;
    sendfile on;
    client_body_temp_path body;
    fastcgi_temp_path fastcgi;
    proxy_temp_path proxy;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    server {{
        listen unix:{runtime}/nginx;
        root {site};
        location = /doku.php {{
            fastcgi_pass unix:{runtime}/php;
            fastcgi_param SCRIPT_FILENAME {site}/wiki/doku.php;
            fastcgi_param SCRIPT_NAME $uri;
            fastcgi_param REQUEST_METHOD $request_method;
            fastcgi_param QUERY_STRING $query_string;
            fastcgi_param REMOTE_ADDR 127.0.0.1;
        }}
    }}
}}
"""
PHP_SETTINGS = """
zend_extension = opcache
extension = ctype
extension = iconv
extension = xml
display_errors = off
log_errors = on
session.gc_probability = 0
session.save_path = {site}/wiki/data/tmp
"""
WIKI_SETTINGS = """<?php
$conf['savedir'] = './data';
$conf['updatecheck'] = 0;
$conf['dnslookups'] = 0;
if (!function_exists('opcache_get_status') || !opcache_get_status(false)) throw new Exception('opcache is off');
"""
# Where Debian puts each directory of DokuWiki.
WIKI_DIRECTORIES = {
    ".": "usr/share/dokuwiki",
    "conf": "etc/dokuwiki",
    "lib": "var/lib/dokuwiki/lib",
    "data": "var/lib/dokuwiki/data",
}


def pack_wiki(unpacked: Path, source: Path) -> None:
    """Adds `wiki.tar` to the source: DokuWiki in one directory, as its authors ship it."""
    root = unpacked if (unpacked / WIKI_DIRECTORIES["."]).exists() else Path("/")
    wiki = source / "wiki"
    for name, origin in WIKI_DIRECTORIES.items():
        shutil.copytree(root / origin, wiki / name, ignore=unwanted, dirs_exist_ok=True)
    # This file would select the settings in /etc.
    (wiki / "inc/preload.php").unlink()
    (wiki / "conf/local.php").write_text(WIKI_SETTINGS)
    # The page has an example that would fetch a feed from the internet.
    page = wiki / "data/pages/wiki/syntax.txt"
    page.write_bytes(re.sub(rb"\{\{rss>.*?\}\}", b"", page.read_bytes()))
    # An old time, because opcache skips files that have just changed.
    run("tar", "-cf", "wiki.tar", "--mode=a+rX,go-w", "--mtime=2020-01-01", "wiki", directory=source)


def unwanted(directory: str, names: list[str]) -> list[str]:
    """Debian's links between the directories, and the translations: thousands of files that no page reads."""
    if Path(directory).name == "lang":
        return [name for name in names if name != "en"]
    return [name for name in names if Path(directory, name).is_symlink()]


def nginx(site: Path) -> contextlib.AbstractContextManager[None]:
    settings = RUNTIME / "nginx.conf"
    settings.write_text(NGINX_SETTINGS.format(runtime=RUNTIME, site=site))
    return running(RUNTIME / "nginx", Path("/usr/sbin/nginx"), "-e", "stderr", "-p", RUNTIME, "-c", settings)


@contextlib.contextmanager
def wiki_servers(site: Path) -> Iterator[None]:
    if not (site / "wiki").exists():
        shell(f'tar -xf "$SOURCE/wiki.tar"; chown -R {NOBODY}:{NOBODY} wiki/data; sync wiki', site)
    settings = RUNTIME / "php.ini"
    settings.write_text(PHP_SETTINGS.format(site=site))
    with (
        running(RUNTIME / "php", newest("bin/php-cgi[0-9]*"), "-n", "-c", settings, "-b", RUNTIME / "php"),
        nginx(site),
    ):
        # Fills the caches of PHP and DokuWiki.
        page_s()
        page_s()
        yield


def page_s() -> float:
    """The time of one page, without the start of curl. The visitor has no cookie, so PHP creates a session."""
    output = run(*CURL, "--write-out", r"\n%{time_total}", PAGE)
    page, seconds = output.rsplit("\n", 1)
    # DokuWiki also sends errors and missing pages with the status 200.
    expect("title in the page", page.count(">Formatting Syntax</h1>"), 1)
    expect("end of the page", page.count("</html>"), 1)
    return float(seconds)


def pages(site: Path, count: int, pause_s: float = 0) -> float:
    seconds = 0.0
    with wiki_servers(site):
        os.sync()
        for _ in range(count):
            time.sleep(pause_s)
            seconds += page_s()
    return seconds


def files(site: Path, clients: int) -> float:
    """Fetches each file of the tree twice."""
    shell(HAVE_TREE, site)
    source = Path(os.environ["SOURCE"])
    paths = sorted((source / "paths").read_text().split() * 2)
    parallel = ["--parallel", "--parallel-immediate", "--parallel-max", str(clients)] if clients > 1 else []
    urls = source / "urls"
    urls.write_text("".join(f"url = http://localhost/{path}\n" for path in paths))
    fetch: list[Word] = [*CURL, *parallel, "--config", urls]
    with nginx(site):
        # Fills the caches.
        run(*fetch)
        seconds, bodies = timed(*fetch)
    expect("bytes from nginx", len(bodies), sum((source / path).stat().st_size for path in paths))
    return seconds
