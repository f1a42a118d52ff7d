package io.understudy.jms;

import java.io.Serializable;
import java.util.HexFormat;
import javax.transaction.xa.XAException;
import javax.transaction.xa.Xid;

/** An XID in the broker's notation, {@code FORMAT:GLOBAL:QUALIFIER}. */
record BranchId(String text) implements Xid, Serializable {
  private static final HexFormat HEX = HexFormat.of();

  static BranchId of(Xid xid) throws XAException {
    byte[] global = xid == null || xid.getFormatId() == -1 ? null : xid.getGlobalTransactionId();
    byte[] qualifier = global == null ? null : xid.getBranchQualifier();
    if (qualifier == null || global.length == 0 || global.length > MAXGTRIDSIZE || qualifier.length > MAXBQUALSIZE) {
      throw Failures.of(XAException.XAER_INVAL, "an XID needs a global ID of 1 to 64 bytes, and a qualifier of up to 64");
    }
    return new BranchId(xid.getFormatId() + ":" + HEX.formatHex(global) + ":" + HEX.formatHex(qualifier));
  }

  @Override
  public int getFormatId() {
    return Integer.parseInt(part(0));
  }

  @Override
  public byte[] getGlobalTransactionId() {
    return HEX.parseHex(part(1));
  }

  @Override
  public byte[] getBranchQualifier() {
    return HEX.parseHex(part(2));
  }

  @Override
  public String toString() {
    return text;
  }

  private String part(int index) {
    return text.split(":", -1)[index];
  }
}
