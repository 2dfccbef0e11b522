/*
** The rare paths of sandbox.h.
*/
#include <string.h>

#include "ldebug.h"
#include "ldo.h"
#include "lstate.h"

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "a string's hash decides the order of a table");

void sandbox_call_count_hook(lua_State *L, size_t steps) {
  /* There is no hook yet while the sandbox is built. */
  if (!(L->hookmask & LUA_MASKCOUNT)) return;
  while (steps >= (size_t)L->hookcount) {
    steps -= L->hookcount;
    resethookcount(L);
    luaD_callhook(L, LUA_HOOKCOUNT, -1);
  }
  L->hookcount -= steps;
}

void sandbox_report_write(lua_State *L, int origin) {
  if (origin == SEALING) luaG_runerror(L, "Attempt to modify a readonly table");
  phase_of(L) = LIBRARY_CHANGED;
}

void sandbox_report_address_key(lua_State *L) {
  if (phase_of(L) >= RUNNING) luaD_callhook(L, LUA_HOOKLINE, -1);
}

size_t sandbox_hash_end(const char *text, size_t len, unsigned int *hash) {
  uint64_t state = *hash, word;
  for (; len > BYTEWISE_HASH_MAX; len -= sizeof word) {
    memcpy(&word, text + len - sizeof word, sizeof word);
    /* The multiplication spreads each bit upwards, and the shift back down. */
    state = (state ^ word) * 0x9e3779b97f4a7c15;
    state ^= state >> 32;
  }
  *hash = (unsigned int)state;
  return len;
}
