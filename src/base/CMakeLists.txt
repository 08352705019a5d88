# SPDX-License-Identifier: Apache-2.0
mcomp_part(base bytes.c err.c log.c log_limit.c text.c timers.c units.c histogram.c crc32.c crc32c.c durable_file.c file_permissions.c json_check.c
  memory.c parallel.c priority.c signals.c spin.c suggest.c system_time.c varint.c)
