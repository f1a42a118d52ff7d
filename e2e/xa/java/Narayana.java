import com.arjuna.ats.arjuna.common.arjPropertyManager;
import com.arjuna.ats.arjuna.recovery.RecoveryManager;
import com.arjuna.ats.arjuna.recovery.RecoveryModule;
import com.arjuna.ats.internal.jta.recovery.arjunacore.XARecoveryModule;
import com.arjuna.ats.internal.jta.resources.arjunacore.XAResourceRecord;
import com.arjuna.ats.internal.jta.resources.arjunacore.XAResourceRecordWrappingPlugin;
import com.arjuna.ats.jta.common.jtaPropertyManager;
import com.arjuna.ats.jta.recovery.XAResourceRecoveryHelper;
import jakarta.transaction.TransactionManager;
import javax.transaction.xa.XAResource;

/** Narayana with its default file log and recovery modules. Recovery runs on request, without its usual delays. */
final class Narayana {
  private Narayana() {}

  /** The log is below the working directory. */
  static TransactionManager start() {
    arjPropertyManager.getCoordinatorEnvironmentBean().setTransactionStatusManagerEnable(false);
    jtaPropertyManager.getJTAEnvironmentBean().setOrphanSafetyInterval(0);
    jtaPropertyManager.getJTAEnvironmentBean().setXAResourceRecordWrappingPlugin(new ResourceNames());
    RecoveryManager.manager(RecoveryManager.DIRECT_MANAGEMENT);
    return com.arjuna.ats.jta.TransactionManager.transactionManager();
  }

  /** One scan. `RecoveryManager.scan` does the same, but sleeps between the passes. */
  static void recover(XAResource... resources) {
    var source = new Source(resources);
    XARecoveryModule.getRegisteredXARecoveryModule().addXAResourceRecoveryHelper(source);
    RecoveryManager.manager().getModules().forEach(RecoveryModule::periodicWorkFirstPass);
    RecoveryManager.manager().getModules().forEach(RecoveryModule::periodicWorkSecondPass);
    XARecoveryModule.getRegisteredXARecoveryModule().removeXAResourceRecoveryHelper(source);
  }

  private record Source(XAResource[] getXAResources) implements XAResourceRecoveryHelper {
    @Override
    public boolean initialise(String settings) {
      return true;
    }
  }

  /** Logs each branch's resource, as application servers do. Recovery can then drop a decision that has been carried out. */
  private static final class ResourceNames implements XAResourceRecordWrappingPlugin {
    @Override
    public void transcribeWrapperData(XAResourceRecord record) {
      if (record.value() instanceof ObservedResource resource) {
        record.setJndiName(resource.name());
      }
    }

    @Override
    public Integer getEISName(XAResource resource) {
      return 0;
    }

    @Override
    public String getEISName(Integer key) {
      return "";
    }
  }
}
