# The deb and the rpm. `pack` collects the files, sets the variables, and runs nFPM in that directory.
name: roster
arch: ${ARCH}
# nFPM writes 1.0.0-rc.4 as 1.0.0~rc.4, which dpkg and rpm order before 1.0.0.
version: ${VERSION}
release: 1
section: net
maintainer: The Roster authors
license: Apache-2.0
description: |-
  A clustered service registry and config service that speaks the Nacos protocol
  Applications with a Nacos client only change the server address.

# The rpm of CentOS 7 and the dpkg of Debian 11 cannot read zstd.
deb:
  compression: gzip
rpm:
  compression: gzip
  buildhost: localhost
  group: Unspecified

overrides:
  deb:
    depends: ["libc6 (>= ${GLIBC})", systemd]
  rpm:
    # CentOS 7 has no systemd-sysusers.
    depends: ["glibc >= ${GLIBC}", systemd, /bin/sh, /usr/sbin/useradd]

scripts:
  postinstall: debian/postinst
  preremove: debian/prerm

contents:
- { src: files/roster, dst: /usr/bin/roster }
- { dst: /etc/roster, type: dir }
- { src: roster.toml, dst: /etc/roster/roster.toml, type: config|noreplace }
- { src: units/*, dst: /usr/lib/systemd/system/ }
- { src: roster.sysusers.conf, dst: /usr/lib/sysusers.d/roster.conf }
- { src: files/man/*, dst: /usr/share/man/man1/ }
- { src: files/completions/roster, dst: /usr/share/bash-completion/completions/ }
- { src: files/completions/roster.fish, dst: /usr/share/fish/vendor_completions.d/ }
- { src: files/completions/_roster, dst: /usr/share/zsh/vendor-completions/, packager: deb }
- { src: files/completions/_roster, dst: /usr/share/zsh/site-functions/, packager: rpm }
- { src: files/*LICENSE*, dst: /usr/share/doc/roster/, packager: deb }
- { dst: /usr/share/licenses/roster, type: dir, packager: rpm }
- { src: files/*LICENSE*, dst: /usr/share/licenses/roster/, packager: rpm }
