# SPDX-License-Identifier: Apache-2.0
"""Operations on bytes, regions, locks and watches. Each is defined once, for both the blocking and the asyncio
interface."""
