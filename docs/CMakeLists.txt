# SPDX-License-Identifier: Apache-2.0
install(FILES man/mcomp.1 man/mcomp-add.1 man/mcomp-bench.1 man/mcomp-cas.1 man/mcomp-cert.1 man/mcomp-clients.1 man/mcomp-completion.1 man/mcomp-config.1
  man/mcomp-copies.1 man/mcomp-dict.1 man/mcomp-doctor.1 man/mcomp-dump.1 man/mcomp-jobs.1 man/mcomp-load.1 man/mcomp-lock.1 man/mcomp-log.1 man/mcomp-map.1
  man/mcomp-array.1 man/mcomp-dev.1 man/mcomp-init.1 man/mcomp-limiter.1 man/mcomp-machine.1 man/mcomp-read.1 man/mcomp-recover.1 man/mcomp-run.1
  man/mcomp-region.1 man/mcomp-save.1 man/mcomp-serve.1 man/mcomp-snapshot.1 man/mcomp-status.1 man/mcomp-stats.1 man/mcomp-top.1 man/mcomp-txn.1
  man/mcomp-table.1 man/mcomp-watch.1 man/mcomp-web.1 man/mcomp-write.1 man/nbdkit-mcomp-plugin.1
  DESTINATION ${CMAKE_INSTALL_MANDIR}/man1)
install(FILES man/libmcomp.3 DESTINATION ${CMAKE_INSTALL_MANDIR}/man3)
install(FILES man/mcomp.cfg.5 DESTINATION ${CMAKE_INSTALL_MANDIR}/man5)
install(FILES man/mcompd.8 man/mcomp-setup.8 man/mcomp-snapd.8 DESTINATION ${CMAKE_INSTALL_MANDIR}/man8)
