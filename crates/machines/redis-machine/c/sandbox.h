/*
** What the sandbox needs from inside the interpreter: the price of library functions, read-only tables, and reports of what a script changes.
** `build.rs` includes this in lstate.h, and inserts the calls. All of it is off before `Feature::DirectLuaCalls`.
*/
#ifndef sandbox_h
#define sandbox_h

/*
** What the interpreter is doing. `sandbox.lua` keeps this in the collector's pause, which is otherwise unused because the collector is stopped.
** Earlier versions leave a lower number there. Each table, closure and upvalue has the phase in which it was created as its `origin`.
*/
enum Phase {
  RUNNING = 202,
  /* As RUNNING, after a write to something that a library's top level created. */
  LIBRARY_CHANGED,
  /* A library's top level is running. */
  LOADING,
  /* The sandbox is creating tables that are read-only afterwards. */
  SEALING
};

#define phase_of(L) (G(L)->gcpause)

/* `origin` lies in padding. Larger objects would move the memory limit of older versions. */
_Static_assert(sizeof(TString) == 24 && sizeof(Udata) == 40 && sizeof(Table) == 64 && sizeof(UpVal) == 40 && sizeof(CClosure) == 56 &&
               sizeof(LClosure) == 48 && sizeof(Proto) == 120 && sizeof(lua_State) == 184, "an object's size has changed");

/* Bytes that a library function builds, or only scans, for the price of one instruction. */
#define BUILT_BYTES_PER_STEP 8
#define SCANNED_BYTES_PER_STEP 32

/* These two bound the C stack. A `gsub` keeps a buffer there, so while it waits for its callback it counts as several C calls. */
#define MATCH_DEPTH_MAX 200
#define GSUB_C_CALLS 7

void sandbox_call_count_hook(lua_State *L, size_t steps);
void sandbox_report_write(lua_State *L, int origin);

/* Tells the hook, by a line event, that a key which is hashed by its address is about to enter a table. This can move the stack. */
void sandbox_report_address_key(lua_State *L);

/* Folds the end of a long string into `hash`, a word at a time. Returns the length of the rest, which is hashed as in Redis. */
size_t sandbox_hash_end(const char *text, size_t len, unsigned int *hash);
#define BYTEWISE_HASH_MAX 128

/* Counts `steps` as instructions. The hook may end the script, collect garbage or move the stack. */
static inline void sandbox_charge(lua_State *L, size_t steps) {
  if (phase_of(L) < RUNNING) return;
  if (steps < (size_t)L->hookcount) L->hookcount -= steps;
  else sandbox_call_count_hook(L, steps);
}

/* Charges for the string on top of the stack. */
static inline void sandbox_charge_result(lua_State *L) {
  sandbox_charge(L, tsvalue(L->top - 1)->len / BUILT_BYTES_PER_STEP);
}

/* Charges for testing one character against the class of a pattern that ends before `end`. */
static inline void sandbox_charge_class(lua_State *L, const char *start, const char *end) {
  sandbox_charge(L, 1 + (size_t)(end - start) / BUILT_BYTES_PER_STEP);
}

/* Comes before every change of an object. Raises an error if it is read-only. */
static inline void sandbox_check_write(lua_State *L, int origin) {
  if (origin >= LOADING && origin != phase_of(L)) sandbox_report_write(L, origin);
}

static inline int sandbox_is_address_key(const TValue *key) { return ttype(key) > LUA_TSTRING; }

#endif
