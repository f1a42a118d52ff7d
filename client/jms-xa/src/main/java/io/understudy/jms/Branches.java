package io.understudy.jms;

import java.lang.ref.WeakReference;
import java.net.URI;
import java.util.Map;
import java.util.WeakHashMap;

/** The unprepared branches that one factory's sessions can join. A branch that no session refers to any more is forgotten. */
final class Branches {
  /** Each branch keeps its own key alive. */
  private final Map<Key, WeakReference<Branch>> byKey = new WeakHashMap<>();

  synchronized void add(Branch branch) {
    // A put alone would keep an older branch's equal key, and lose the entry with it.
    byKey.remove(branch.key());
    byKey.put(branch.key(), new WeakReference<>(branch));
  }

  /** Returns null if there is none. */
  synchronized Branch find(Key key) {
    WeakReference<Branch> found = byKey.get(key);
    return found == null ? null : found.get();
  }

  synchronized void remove(Branch branch) {
    if (find(branch.key()) == branch) {
      byKey.remove(branch.key());
    }
  }

  /** A joined session acts with the holder's permissions, so both need the same broker and user. */
  record Key(URI uri, String username, BranchId id) {}
}
